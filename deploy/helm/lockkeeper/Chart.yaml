apiVersion: v2
name: lockkeeper
description: (Experimental) An etcd cluster that admits members one at a time, and never bootstraps twice
type: application
version: 0.2.0
appVersion: 0.2.0
kubeVersion: ">=1.27.0-0"
keywords: [etcd]
