# A StatefulSet of three peers. Build the Containerfile, push the image and set `image` below. Then:
#   for file in secret token; do head -c 32 /dev/urandom | base64 > $file; done
#   kubectl create secret generic henge --from-file=secret --from-file=token
#   kubectl apply -f docs/deploy/kubernetes.yaml
#   kubectl exec henge-0 -- henge form 127.0.0.1:7401
# Forming is a manual step, so that a pod that has lost its volume never starts a second cluster. The other pods then join.
# Grow:
#   kubectl scale statefulset henge --replicas 5
# Shrink, from the highest ordinal. A pod that has left fails to restart until it is scaled away:
#   kubectl exec henge-0 -- henge cluster leave henge-4 --yes --wait
#   kubectl scale statefulset henge --replicas 4 && kubectl delete pvc data-henge-4
# After a lost volume, remove the old member. The empty pod then joins under the same name:
#   kubectl exec henge-0 -- henge cluster remove henge-2 --allow-fewer-replicas --yes --wait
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
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: henge
spec:
  maxUnavailable: 1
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
  # Time for hints to reach a restarted pod before the next one stops.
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
      terminationGracePeriodSeconds: 30
      securityContext: { runAsNonRoot: true, fsGroup: 7401, fsGroupChangePolicy: OnRootMismatch }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: henge }
      containers:
        - name: henge
          image: registry.example.org/henge:0.1.0
          env:
            - { name: HENGE_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: HENGE_LISTEN, value: "0.0.0.0:7401" }
            - { name: HENGE_ADVERTISE, value: "$(HENGE_NAME).henge-peers.$(NAMESPACE).svc:7401" }
            - { name: HENGE_JOIN, value: "henge-0.henge-peers:7401,henge-1.henge-peers:7401,henge-2.henge-peers:7401" }
            - { name: HENGE_SECRET_FILE, value: /etc/henge/secret }
            # The frontends require the token, but are not encrypted.
            - { name: HENGE_HTTP, value: "0.0.0.0:7501" }
            - { name: HENGE_RESP, value: "0.0.0.0:7601" }
            - { name: HENGE_CLIENT_TOKEN_FILE, value: /etc/henge/token }
            - { name: HENGE_INSECURE, value: "true" }
          ports:
            - { name: native, containerPort: 7401 }
            - { name: http, containerPort: 7501 }
            - { name: resp, containerPort: 7601 }
          startupProbe: { httpGet: { path: /healthz, port: http }, periodSeconds: 2, failureThreshold: 300 }
          livenessProbe: { httpGet: { path: /healthz, port: http }, timeoutSeconds: 5, failureThreshold: 6 }
          readinessProbe: { httpGet: { path: /readyz, port: http }, periodSeconds: 2 }
          resources:
            requests: { cpu: 500m, memory: 1536Mi }
            limits: { memory: 1536Mi }
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: credentials, mountPath: /etc/henge, readOnly: true }
      volumes:
        - name: credentials
          secret: { secretName: henge }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
