apiVersion: v2
name: dynacache
description: A distributed cache with TLS and access tokens, for Python, Redis and HTTP clients.
type: application
version: 0.17.0
appVersion: 0.17.0
