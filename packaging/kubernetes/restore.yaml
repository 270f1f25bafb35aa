# Creates the volume of server 3 and restores a backup into it from standard input or a bucket. Set `image` below,
# and follow docs/deployment/kubernetes.md.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-rollcall-3
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 2Gi}
---
apiVersion: v1
kind: Pod
metadata:
  name: rollcall-restore
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: restore
      image: rollcall
      # For periodic backups, replace the source with the archive's location. If it has several folders, add --folder=FOLDER.
      args: [restore, "-", --id, "3"]
      envFrom: [{secretRef: {name: rollcall-archive, optional: true}}]
      stdin: true
      stdinOnce: true
      securityContext:
        allowPrivilegeEscalation: false
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /var/lib/rollcall}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-rollcall-3}
