# Installs the chart with Argo CD. See deploy/helm/docs/recipes.md.
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: etcd
  namespace: argocd
spec:
  project: default
  source:
    repoURL: ghcr.io/OWNER/charts
    chart: lockkeeper
    targetRevision: 0.2.0
    helm:
      # Never change these two names: that would create a second, empty cluster.
      releaseName: etcd
      valuesObject:
        fullnameOverride: etcd
  destination:
    server: https://kubernetes.default.svc
    namespace: etcd
  syncPolicy:
    # The guide explains why you should not add Replace=true or Force=true.
    automated: { selfHeal: true }
    syncOptions: [CreateNamespace=true]
