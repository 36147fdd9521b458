"""A real Kubernetes API server stores its objects in metastore."""
