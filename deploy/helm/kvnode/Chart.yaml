apiVersion: v2
name: kvnode
description: A replicated key-value store for large values, with an S3 API
version: 0.1.0
appVersion: 0.1.0
# For the label with the number of a pod.
kubeVersion: ">=1.28.0-0"
