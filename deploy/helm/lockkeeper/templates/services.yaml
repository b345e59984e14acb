apiVersion: v1
kind: Service
metadata:
  {{- include "lockkeeper.metadata" (list . "") | nindent 2 }}
spec:
  selector:
    {{- include "lockkeeper.selector" . | nindent 4 }}
  ports:
    - { name: client, port: 2379, targetPort: client, appProtocol: tcp }
---
apiVersion: v1
kind: Service
metadata:
  {{- include "lockkeeper.metadata" (list . "-peers") | nindent 2 }}
spec:
  clusterIP: None
  # The members must find each other in order to become ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "lockkeeper.selector" . | nindent 4 }}
  ports:
    - { name: client, port: 2379, targetPort: client, appProtocol: tcp }
    - { name: peer, port: 2380, appProtocol: tcp }
    - { name: metrics, port: 2381 }
    - { name: api, port: 9443, appProtocol: tcp }
