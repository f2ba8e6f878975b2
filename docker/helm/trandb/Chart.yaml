apiVersion: v2
name: trandb
description: A replicated in-memory key-value database with transactions, driven over HTTP
type: application
version: 0.2.0
appVersion: 0.2.0
kubeVersion: ">=1.32.0-0"
