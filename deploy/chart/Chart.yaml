apiVersion: v2
name: pgquorum
description: Highly available PostgreSQL without an operator or a consensus store
type: application
version: 0.10.0
appVersion: 0.10.0
kubeVersion: ">=1.25.0-0"
