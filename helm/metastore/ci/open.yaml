# Neither users nor TLS: every pod that reaches a member can read and write all keys.
auth: {enabled: false}
