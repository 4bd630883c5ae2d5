---
# The volume of the first pod. The StatefulSet finds it by its name.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: "data-<name>-0"
  namespace: "<namespace>"
  labels: { <labels>, app.kubernetes.io/component: node }
spec:
  <data_claim>
---
# Fails, and changes nothing, if that volume has data.
apiVersion: batch/v1
kind: Job
metadata:
  name: "<name>-restore"
  namespace: "<namespace>"
  labels: { <labels> }
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: { <labels>, app.kubernetes.io/component: restore }
    spec:
      restartPolicy: Never
      <pod>
      containers:
        - name: restore
          args: [restore, "<backup>", --data, /var/lib/<program>/data<restore_options>]
          stdin: <reads_stdin>
          stdinOnce: <reads_stdin>
          <container>
          volumeMounts:
            - { name: data, mountPath: /var/lib/<program> }
            - { name: backups, mountPath: /backups, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - { name: data, persistentVolumeClaim: { claimName: "data-<name>-0" } }
        - { name: backups, persistentVolumeClaim: { claimName: "<name>-backups" } }
        - { name: tmp, emptyDir: {} }
