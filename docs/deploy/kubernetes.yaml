# A StatefulSet of three peers with TLS, and HAProxy as their one address.
# Build the Containerfile, push the image and set the first `image` below. Then, with your namespace in place of `default`:
#   for file in secret token; do openssl rand -hex 24 > $file; done
#   kubectl create secret generic henge --from-file=secret --from-file=token
#   henge tls init \
#     'henge,henge.default.svc,henge.default.svc.cluster.local,*.henge-peers.default.svc,henge-proxy,henge-proxy.default.svc'
#   kubectl create secret generic henge-tls --from-file=ca.crt=tls/ca.pem --from-file=tls.crt=tls/henge.pem --from-file=tls.key=tls/henge.key
#   kubectl create configmap henge-proxy --from-file=docs/deploy/haproxy.cfg
#   kubectl apply -f docs/deploy/kubernetes.yaml
#   kubectl exec henge-0 -- sh -c 'henge form $HENGE_JOIN'
# Run that once all three pods are running. It is safe to repeat: it forms a cluster only if none of them has one.
# Clients need tls/ca.pem and the token. cert-manager can maintain henge-tls instead; peers reload it without a restart.
# The proxy does not, so change the CA only as docs/operate/replace-ca.md describes.
# Point a Redis application at the serial port, with the token as its password:
#   redis-cli -u "rediss://default:$(cat token)@henge-proxy.default.svc:7800" --cacert tls/ca.pem LPUSH jobs first
# S3 clients need credentials instead of the token:
#   kubectl exec henge-0 -- henge token create files --rights write --s3
#   aws --endpoint-url https://henge-proxy.default.svc:7700 --ca-bundle tls/ca.pem --region us-east-1 s3 mb s3://files
# Upgrade, or change any other setting. No peer restarts until the script runs:
#   kubectl apply -f docs/deploy/kubernetes.yaml && docs/deploy/rollout.sh
# If the cluster runs without TLS, first roll out this file with HENGE_TLS_OPTIONAL and HENGE_INSECURE set to "true".
# Grow:
#   kubectl scale statefulset henge --replicas 5
# Shrink, from the highest ordinal. A pod that has left fails to restart until it is scaled away:
#   kubectl exec henge-0 -- henge cluster leave henge-4 --yes --wait
#   kubectl scale statefulset henge --replicas 4 && kubectl delete pvc data-henge-4
# After a lost volume, let the empty pod replace the member of its name. Remove the variable once that pod is ready:
#   kubectl set env statefulset/henge 'HENGE_REPLACE=$(HENGE_NAME)' && kubectl delete pod henge-2
#   kubectl set env statefulset/henge HENGE_REPLACE-
apiVersion: v1
kind: Service
metadata:
  name: henge-peers
spec:
  clusterIP: None
  # Peers must find each other to become ready.
  publishNotReadyAddresses: true
  selector: { app: henge }
  ports:
    - { name: native, port: 7401 }
---
# Leads straight to a ready peer. That suits native and Sentinel clients, which fail over by themselves.
apiVersion: v1
kind: Service
metadata:
  name: henge
spec:
  selector: { app: henge }
  ports:
    - { name: native, port: 7401 }
    - { name: http, port: 7501 }
    - { name: resp, port: 7601 }
    - { name: s3, port: 7701 }
    - { name: resp-serial, port: 7801 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: henge
spec:
  maxUnavailable: 1
  # Otherwise two unready pods could not be evicted, even for the change that repairs them. Needs Kubernetes 1.27.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: { app: henge }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: henge
spec:
  serviceName: henge-peers
  replicas: 3
  # Readiness needs a quorum, so after a full stop no pod would become ready alone.
  podManagementPolicy: Parallel
  # With Parallel, a RollingUpdate stops a pod although another is down, and ignores the disruption budget. rollout.sh obeys it.
  # The null lets `kubectl apply` convert a StatefulSet that has had a RollingUpdate.
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  # Time for a restarted pod to prove stable before rollout.sh stops the next one.
  minReadySeconds: 30
  selector:
    matchLabels: { app: henge }
  template:
    metadata:
      labels: { app: henge }
    spec:
      # Service links would add HENGE_* variables.
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 40
      securityContext:
        runAsNonRoot: true
        fsGroup: 7401
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      # Two replicas on one node would fail together. The cluster needs a node for each pod.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app: henge }
      containers:
        - name: henge
          image: registry.example.org/henge:0.8.0
          env:
            - { name: HENGE_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: DOMAIN, value: "henge-peers.$(NAMESPACE).svc" }
            - { name: HENGE_LISTEN, value: "0.0.0.0:7401" }
            - { name: HENGE_ADVERTISE, value: "$(HENGE_NAME).$(DOMAIN):7401" }
            - { name: HENGE_JOIN, value: "henge-0.$(DOMAIN):7401,henge-1.$(DOMAIN):7401,henge-2.$(DOMAIN):7401" }
            - { name: HENGE_SECRET_FILE, value: /etc/henge/secret }
            - { name: HENGE_TLS_CA, value: /etc/henge-tls/ca.crt }
            - { name: HENGE_TLS_CERT, value: /etc/henge-tls/tls.crt }
            - { name: HENGE_TLS_KEY, value: /etc/henge-tls/tls.key }
            - { name: HENGE_HTTP, value: "0.0.0.0:7501" }
            - { name: HENGE_RESP, value: "0.0.0.0:7601" }
            - { name: HENGE_RESP_SERIAL, value: "0.0.0.0:7801" }
            - { name: HENGE_S3, value: "0.0.0.0:7701" }
            # For the sharded port. The serial port always allows all commands.
            - { name: HENGE_RESP_ALLOW, value: "batch-multi" }
            - { name: HENGE_CLIENT_TOKEN_FILE, value: /etc/henge/token }
          ports:
            - { name: native, containerPort: 7401 }
            - { name: http, containerPort: 7501 }
            - { name: resp, containerPort: 7601 }
            - { name: s3, containerPort: 7701 }
            - { name: resp-serial, containerPort: 7801 }
          startupProbe: { httpGet: { path: /healthz, port: http, scheme: HTTPS }, periodSeconds: 2, failureThreshold: 300 }
          livenessProbe: { httpGet: { path: /healthz, port: http, scheme: HTTPS }, timeoutSeconds: 5, failureThreshold: 6 }
          # Plain /readyz fails at every pod while two of five are down, and rollout.sh would then evict those that still serve.
          readinessProbe: { httpGet: { path: /readyz/serial, port: http, scheme: HTTPS }, periodSeconds: 2 }
          # The Service still sends new connections for a moment after a pod begins to terminate.
          lifecycle: { preStop: { exec: { command: [sleep, "5"] } } }
          resources:
            requests: { cpu: 500m, memory: 1536Mi }
            limits: { memory: 1536Mi }
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: credentials, mountPath: /etc/henge, readOnly: true }
            # Without subPath, which would keep renewed files from the pod.
            - { name: tls, mountPath: /etc/henge-tls, readOnly: true }
      volumes:
        - name: credentials
          secret: { secretName: henge }
        - name: tls
          secret: { secretName: henge-tls }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
---
# The address for applications. A Service alone leaves their connections to a frozen or cut-off peer open; HAProxy closes them.
apiVersion: v1
kind: Service
metadata:
  name: henge-proxy
spec:
  # Each client uses the proxy on its own node. Connections to one elsewhere would hang if that node vanished.
  internalTrafficPolicy: Local
  selector: { app: henge-proxy }
  ports:
    - { name: http, port: 7500 }
    - { name: resp, port: 7600 }
    - { name: s3, port: 7700 }
    - { name: resp-serial, port: 7800 }
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: henge-proxy
spec:
  # A node's new proxy starts before its old one stops.
  updateStrategy: { type: RollingUpdate, rollingUpdate: { maxSurge: 1, maxUnavailable: 0 } }
  selector:
    matchLabels: { app: henge-proxy }
  template:
    metadata:
      labels: { app: henge-proxy }
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      # Every node with a client needs a proxy. Each proxy checks the peers, so in a large cluster select only those nodes.
      nodeSelector: { kubernetes.io/os: linux }
      tolerations: [{ operator: Exists }]
      securityContext:
        runAsNonRoot: true
        runAsUser: 99
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: haproxy
          image: docker.io/library/haproxy:3.2
          args: [haproxy, -f, /etc/henge-proxy/haproxy.cfg]
          env:
            - { name: NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            # Change these two if your cluster has another name server or domain. HAProxy uses no search domains for the peers.
            - { name: PEER_DNS, value: "kube-dns.kube-system.svc:53" }
            - { name: DOMAIN, value: "henge-peers.$(NAMESPACE).svc.cluster.local" }
            - { name: PEER_1, value: "henge-0.$(DOMAIN)" }
            - { name: PEER_2, value: "henge-1.$(DOMAIN)" }
            - { name: PEER_3, value: "henge-2.$(DOMAIN)" }
            # These are used once the StatefulSet has grown.
            - { name: PEER_4, value: "henge-3.$(DOMAIN)" }
            - { name: PEER_5, value: "henge-4.$(DOMAIN)" }
            - { name: PEER_CA, value: /etc/henge-tls/ca.crt }
            - { name: LISTEN_HTTP, value: "0.0.0.0:7500" }
            - { name: LISTEN_SHARDED, value: "0.0.0.0:7600" }
            - { name: LISTEN_S3, value: "0.0.0.0:7700" }
            - { name: LISTEN_SERIAL, value: "0.0.0.0:7800" }
          ports:
            - { name: http, containerPort: 7500 }
            - { name: resp, containerPort: 7600 }
            - { name: s3, containerPort: 7700 }
            - { name: resp-serial, containerPort: 7800 }
          # A peer answers this, so a proxy that reaches none never replaces one that works. The probe outlasts a failover.
          readinessProbe: { httpGet: { path: /healthz, port: http, scheme: HTTPS }, periodSeconds: 2, failureThreshold: 15 }
          lifecycle: { preStop: { exec: { command: [sleep, "5"] } } }
          resources:
            requests: { cpu: 50m, memory: 128Mi }
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts:
            - { name: config, mountPath: /etc/henge-proxy, readOnly: true }
            - { name: tls, mountPath: /etc/henge-tls, readOnly: true }
      volumes:
        - name: config
          configMap: { name: henge-proxy }
        - name: tls
          secret: { secretName: henge-tls, items: [{ key: ca.crt, path: ca.crt }] }
