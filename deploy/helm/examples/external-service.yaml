# Exposes the release `etcd` outside the cluster. See deploy/helm/docs/recipes.md.
apiVersion: v1
kind: Service
metadata:
  name: etcd-external
  # Add your provider's annotation for an internal load balancer. It must pass TCP through, and not terminate TLS.
spec:
  # Or NodePort, with the next field removed.
  type: LoadBalancer
  loadBalancerSourceRanges: [10.0.0.0/8]
  # Preserves the client's address, for an `ipBlock` in `networkPolicy.clients`. Only nodes with a member respond.
  externalTrafficPolicy: Local
  selector:
    app.kubernetes.io/name: lockkeeper
    app.kubernetes.io/instance: etcd
  ports:
    - { name: client, port: 2379, targetPort: client }
