apiVersion: v2
name: trandb
description: A replicated in-memory key-value database with transactions, driven over HTTP
type: application
version: 0.1.2
appVersion: 0.1.2
kubeVersion: ">=1.32.0-0"
