# Backs up the cluster of kubernetes.yaml every night, verifies the file, and then deletes the backups that are over a week old.
# Set `image` below, and give the volume room for eight backups. Copy the files to another site too; they are not encrypted.
#   kubectl apply -f docs/deploy/kubernetes-backup.yaml
#   kubectl create job first-backup --from cronjob/henge-backup
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: henge-backups
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: { storage: 80Gi }
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: henge-backup
spec:
  schedule: "0 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        spec:
          restartPolicy: Never
          enableServiceLinks: false
          automountServiceAccountToken: false
          securityContext:
            runAsNonRoot: true
            fsGroup: 7401
            seccompProfile: { type: RuntimeDefault }
          containers:
            - name: backup
              image: registry.example.org/henge:0.8.0
              workingDir: /backups
              command:
                - sh
                - -ec
                - |
                  file=`date +%F-%H%M%S`.henge
                  henge backup "$file"
                  henge restore --verify "$file"
                  find . -maxdepth 1 -name '*.henge' -mtime +6 -delete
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
