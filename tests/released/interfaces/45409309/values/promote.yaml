follow: {promote: 8e9e05c52164694d}
