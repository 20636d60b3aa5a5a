# Three metadata nodes and two proxies. First create these in the same namespace:
#   secret shardline-tls      ca.crt, tls.crt, tls.key: valid for server and client authentication,
#                             issued for shardline-meta-{0,1,2}.shardline-meta
#   secret shardline-servers  password: for the `shardline` account on the database servers
#   configmap shardline       cluster.yaml, with the addresses of each shard's servers
apiVersion: v1
kind: Service
metadata:
  name: shardline-meta
spec:
  clusterIP: None
  # Metadata nodes must discover each other before they are ready.
  publishNotReadyAddresses: true
  selector: {app: shardline-meta}
  ports: [{name: meta, port: 4390}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: shardline-meta
spec:
  serviceName: shardline-meta
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: shardline-meta}
  template:
    metadata:
      labels: {app: shardline-meta}
    spec:
      securityContext: {fsGroup: 999, runAsNonRoot: true}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: shardline-meta}
      containers:
        - name: meta
          image: shardline
          command: [sh, -c]
          args:
            - |
              export SHARDLINE_NODE_ID=$((${HOSTNAME##*-} + 1))
              if [ "$SHARDLINE_NODE_ID" = 1 ]; then export SHARDLINE_BOOTSTRAP=/etc/shardline/cluster.yaml; fi
              exec shardline meta
          env:
            - {name: SHARDLINE_META_LISTEN, value: "0.0.0.0:4390"}
            - name: SHARDLINE_PEERS
              value: "1=shardline-meta-0.shardline-meta:4390,2=shardline-meta-1.shardline-meta:4390,3=shardline-meta-2.shardline-meta:4390"
            - {name: SHARDLINE_DATA_DIR, value: /var/lib/shardline/meta}
            - {name: SHARDLINE_META_TLS_CA, value: /etc/shardline-tls/ca.crt}
            - {name: SHARDLINE_META_TLS_CERT, value: /etc/shardline-tls/tls.crt}
            - {name: SHARDLINE_META_TLS_KEY, value: /etc/shardline-tls/tls.key}
            - {name: SHARDLINE_LOG_FORMAT, value: json}
          ports: [{name: meta, containerPort: 4390}]
          readinessProbe:
            tcpSocket: {port: meta}
          resources:
            requests: {cpu: 250m, memory: 256Mi}
          volumeMounts:
            - {name: data, mountPath: /var/lib/shardline}
            - {name: tls, mountPath: /etc/shardline-tls}
            - {name: configuration, mountPath: /etc/shardline}
      volumes:
        - name: tls
          secret: {secretName: shardline-tls, defaultMode: 0440}
        - name: configuration
          configMap: {name: shardline}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 5Gi}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: shardline-meta
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: shardline-meta}
---
apiVersion: v1
kind: Service
metadata:
  name: shardline
spec:
  selector: {app: shardline-proxy}
  ports:
    - {name: mysql, port: 3306, targetPort: mysql}
    - {name: console, port: 4380, targetPort: console}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shardline-proxy
spec:
  replicas: 2
  selector:
    matchLabels: {app: shardline-proxy}
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  template:
    metadata:
      labels: {app: shardline-proxy}
    spec:
      securityContext: {fsGroup: 999, runAsNonRoot: true}
      # Must exceed the time that a stopping proxy waits for open transactions.
      terminationGracePeriodSeconds: 30
      containers:
        - name: proxy
          image: shardline
          args: [proxy]
          env:
            - name: POD_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
            # Proxies query each other's sessions at their listen address, so use the pod IP.
            - {name: SHARDLINE_LISTEN, value: "$(POD_IP):4306"}
            - {name: SHARDLINE_ADMIN_LISTEN, value: "$(POD_IP):4380"}
            - {name: SHARDLINE_ADMIN_TLS_CERT, value: /etc/shardline-tls/tls.crt}
            - {name: SHARDLINE_ADMIN_TLS_KEY, value: /etc/shardline-tls/tls.key}
            - {name: SHARDLINE_ADMIN_TOKEN_FILE, value: /var/lib/shardline/console.token}
            - name: SHARDLINE_META
              value: "shardline-meta-0.shardline-meta:4390,shardline-meta-1.shardline-meta:4390,shardline-meta-2.shardline-meta:4390"
            - {name: SHARDLINE_META_TLS_CA, value: /etc/shardline-tls/ca.crt}
            - {name: SHARDLINE_META_TLS_CERT, value: /etc/shardline-tls/tls.crt}
            - {name: SHARDLINE_META_TLS_KEY, value: /etc/shardline-tls/tls.key}
            - {name: SHARDLINE_BACKEND_PASSWORD_FILE, value: /etc/shardline-servers/password}
            - {name: SHARDLINE_LOG_FORMAT, value: json}
          ports:
            - {name: mysql, containerPort: 4306}
            - {name: console, containerPort: 4380}
          readinessProbe:
            httpGet: {path: /readyz, port: console, scheme: HTTPS}
            periodSeconds: 2
          livenessProbe:
            httpGet: {path: /healthz, port: console, scheme: HTTPS}
            failureThreshold: 6
          resources:
            requests: {cpu: "1", memory: 512Mi}
          volumeMounts:
            - {name: state, mountPath: /var/lib/shardline}
            - {name: tls, mountPath: /etc/shardline-tls}
            - {name: servers, mountPath: /etc/shardline-servers}
      volumes:
        - name: state
          emptyDir: {}
        - name: tls
          secret: {secretName: shardline-tls, defaultMode: 0440}
        - name: servers
          secret: {secretName: shardline-servers, defaultMode: 0440}
