# A three-node cluster with TLS and passwords. Create the Secret first: see docs/start/install.md.

# Gives each pod a stable name. Peers must find a node before it is ready.
apiVersion: v1
kind: Service
metadata:
  name: meridian-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: meridian
  ports:
    - {name: rpc, port: 26357}
---
# Sends SQL clients to ready nodes.
apiVersion: v1
kind: Service
metadata:
  name: meridian
spec:
  selector:
    app.kubernetes.io/name: meridian
  ports:
    - {name: sql, port: 26257}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: meridian
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: meridian
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: meridian
spec:
  serviceName: meridian-nodes
  replicas: 3
  # No node is ready until a majority runs. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: meridian
  template:
    metadata:
      labels:
        app.kubernetes.io/name: meridian
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # Covers the drain (60 s) and the shutdown (15 s).
      terminationGracePeriodSeconds: 90
      securityContext:
        runAsNonRoot: true
        fsGroup: 10001
        # The default policy would make private keys group-readable at every mount.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: meridian
      containers:
        - name: meridian
          image: meridian:local
          args:
            - start
            - --rpc-addr=0.0.0.0:26357
            - --join=meridian-0.meridian-nodes:26357
            - --join=meridian-1.meridian-nodes:26357
            - --join=meridian-2.meridian-nodes:26357
            - --cert-host=meridian,meridian.$(NAMESPACE),meridian.$(NAMESPACE).svc
            - --cert-host=meridian.$(NAMESPACE).svc.cluster.local
            - --token-file=/etc/meridian-secrets/token
            - --root-password-file=/etc/meridian-secrets/root-password
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: MERIDIAN_ADVERTISE_ADDR
              value: $(POD).meridian-nodes:26357
          ports:
            - {name: sql, containerPort: 26257}
            - {name: rpc, containerPort: 26357}
            - {name: https, containerPort: 8080}
          startupProbe:
            httpGet: {scheme: HTTPS, port: https, path: /health}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 60
          livenessProbe:
            httpGet: {scheme: HTTPS, port: https, path: /health}
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {scheme: HTTPS, port: https, path: "/health?ready=1"}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 2
          lifecycle:
            preStop:
              exec:
                command:
                  - sh
                  - -c
                  # After a lost volume, several nodes have this address. The last is this one.
                  - |
                    meridian node status |
                      awk '$2 == ENVIRON["MERIDIAN_ADVERTISE_ADDR"] { id = $1 } END { print id }' |
                      xargs meridian node drain --wait=60s
          resources:
            requests: {cpu: "1", memory: 3Gi}
            limits: {memory: 3Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/meridian}
            - {name: secrets, mountPath: /etc/meridian-secrets, readOnly: true}
      volumes:
        - name: secrets
          secret: {secretName: meridian}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
---
# Creates the cluster and exits. Running it again changes nothing.
apiVersion: batch/v1
kind: Job
metadata:
  name: meridian-init
spec:
  # A Job's image cannot change, so a finished Job would block applying an upgrade.
  ttlSecondsAfterFinished: 60
  template:
    spec:
      restartPolicy: OnFailure
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: init
          image: meridian:local
          command:
            - sh
            - -c
            - |
              until error=$$(meridian init 2>&1); do
                echo "$error"
                case $error in *"initialised already"*) exit 0 ;; esac
                sleep 2
              done
          env:
            - {name: MERIDIAN_RPC_ADDR, value: "meridian-0.meridian-nodes:26357"}
            - {name: MERIDIAN_TOKEN_FILE, value: /etc/meridian-secrets/token}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: secrets, mountPath: /etc/meridian-secrets, readOnly: true}
      volumes:
        - name: secrets
          secret: {secretName: meridian}
