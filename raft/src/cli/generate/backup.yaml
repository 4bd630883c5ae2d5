---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: "<name>-backup"
  namespace: "<namespace>"
  labels: { <labels> }
spec:
  schedule: "<backup_schedule>"
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # A job that hangs would block all later ones.
      activeDeadlineSeconds: 21600
      template:
        metadata:
          labels: { <labels>, app.kubernetes.io/component: backup }
        spec:
          restartPolicy: Never
          <pod>
          containers:
            - name: backup
              args: [backup, --out, /backups, --keep, "<backup_keep>"]
              <container>
              env:
                - { name: <prefix>_ENDPOINTS, value: "https://<name>.<namespace>.svc:<port>" }
                - { name: <prefix>_CA, value: /tls/ca.crt }
                - { name: <prefix>_CERT, value: /tls/tls.crt }
                - { name: <prefix>_KEY, value: /tls/tls.key }
              volumeMounts:
                - { name: backups, mountPath: /backups }
                - { name: tls, mountPath: /tls, readOnly: true }
          volumes:
            - { name: backups, persistentVolumeClaim: { claimName: "<name>-backups" } }
            - { name: tls, secret: { secretName: "<name>-backup-tls", defaultMode: 288 } }
