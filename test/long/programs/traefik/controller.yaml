# What Traefik's chart creates besides CRDs and roles, with a local plugin that sets a response header.
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: traefik
  annotations: {ingressclass.kubernetes.io/is-default-class: "true"}
spec: {controller: traefik.io/ingress-controller}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: traefik-ingress-controller} # the subject of Traefik's reference RBAC
---
apiVersion: v1
kind: Service
metadata: {name: traefik}
spec:
  type: LoadBalancer
  selector: {app: traefik}
  ports:
  - {name: web, port: 80, targetPort: 8000}
  - {name: websecure, port: 443, targetPort: 8443}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: stamp}
data:
  .traefik.yml: |
    displayName: Stamp
    summary: Sets the response header X-Stamp
    type: middleware
    import: plugins.test/stamp
    testData: {text: sample}
  stamp.go: |
    package stamp

    import (
      "context"
      "net/http"
    )

    type Config struct{ Text string }

    func CreateConfig() *Config { return &Config{} }

    func New(ctx context.Context, next http.Handler, config *Config, name string) (http.Handler, error) {
      return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
        w.Header().Set("X-Stamp", config.Text)
        next.ServeHTTP(w, r)
      }), nil
    }
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: traefik}
spec:
  selector: {matchLabels: {app: traefik}}
  template:
    metadata: {labels: {app: traefik}}
    spec:
      serviceAccountName: traefik-ingress-controller
      containers:
      - name: traefik
        image: traefik:v3.7.1
        args:
        - --global.checkNewVersion=false
        - --entryPoints.web.address=:8000
        - --entryPoints.websecure.address=:8443
        - --entryPoints.websecure.http.tls=true
        - --providers.kubernetesCRD
        - --providers.kubernetesIngress.ingressEndpoint.publishedService=default/traefik
        - --experimental.localPlugins.stamp.moduleName=plugins.test/stamp
        volumeMounts: [{name: plugin, mountPath: /plugins-local/src/plugins.test/stamp}]
      volumes: [{name: plugin, configMap: {name: stamp}}]
