---
# Saves every call, and a backup now and then.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: "<name>-archive"
  namespace: "<namespace>"
  labels: { <labels> }
spec:
  replicas: 1
  # Only one machine can mount the volume.
  strategy: { type: Recreate }
  selector:
    matchLabels: { <labels>, app.kubernetes.io/component: archive }
  template:
    metadata:
      labels: { <labels>, app.kubernetes.io/component: archive }
    spec:
      <pod>
      containers:
        - name: archive
          args: [backup, --follow, --out, /backups, --keep, "<archive_keep>"]
          <container>
          env:
            - { name: <prefix>_ENDPOINTS, value: "<endpoints>" }
            - { name: <prefix>_CA, value: /tls/ca.crt }
            - { name: <prefix>_CERT, value: /tls/tls.crt }
            - { name: <prefix>_KEY, value: /tls/tls.key }
          volumeMounts:
            - { name: backups, mountPath: /backups }
            - { name: tls, mountPath: /tls, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - { name: backups, persistentVolumeClaim: { claimName: "<name>-backups" } }
        - { name: tls, secret: { secretName: "<name>-backup-tls", defaultMode: 288 } }
        # For `log`, `state` and `replay` in this pod.
        - { name: tmp, emptyDir: {} }
