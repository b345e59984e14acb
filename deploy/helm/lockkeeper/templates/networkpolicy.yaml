{{- with .Values.networkPolicy.clients }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "lockkeeper.metadata" (list $ "") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "lockkeeper.selector" $ | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # The members, on all ports.
    - from:
        - podSelector:
            matchLabels:
              {{- include "lockkeeper.selector" $ | nindent 14 }}
    # The clients, and `helm test`.
    - ports:
        - { port: 2379, protocol: TCP }
      from:
        - podSelector:
            matchLabels:
              {{- include "lockkeeper.testLabels" $ | nindent 14 }}
        {{- tpl (toYaml .) $ | nindent 8 }}
    # Prometheus, wherever it runs. etcd's metrics contain no keys or values, and the join API requires a token.
    - ports:
        - { port: 2381, protocol: TCP }
        - { port: 9443, protocol: TCP }
{{- end }}
