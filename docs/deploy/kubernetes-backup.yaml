# Records every change of the cluster of kubernetes.yaml, and keeps a week of them.
# Set `image` below, and size the volume as in docs/operate/backup.md. Copy the files to another site too; they are not encrypted.
#   kubectl apply -f docs/deploy/kubernetes-backup.yaml
#   kubectl exec deployment/henge-backup -- henge restore --verify /backups
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: henge-backups
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: { storage: 80Gi }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: henge-backup
spec:
  replicas: 1
  # Only one process can lock the directory.
  strategy: { type: Recreate }
  selector:
    matchLabels: { app: henge-backup }
  template:
    metadata:
      labels: { app: henge-backup }
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 7401
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: backup
          image: registry.example.org/henge:0.8.0
          workingDir: /backups
          command: [henge, backup, ., --follow, --keep, 7d]
          env:
            - { name: NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: HENGE_PEER, value: "henge.$(NAMESPACE).svc:7401" }
            - { name: HENGE_TLS_CA, value: /etc/henge-tls/ca.crt }
            - { name: HENGE_TOKEN_FILE, value: /etc/henge/token }
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts:
            - { name: backups, mountPath: /backups }
            - { name: credentials, mountPath: /etc/henge, readOnly: true }
            - { name: tls, mountPath: /etc/henge-tls, readOnly: true }
      volumes:
        - name: backups
          persistentVolumeClaim: { claimName: henge-backups }
        - name: credentials
          secret: { secretName: henge, items: [{ key: token, path: token }] }
        - name: tls
          secret: { secretName: henge-tls, items: [{ key: ca.crt, path: ca.crt }] }
