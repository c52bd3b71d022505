# Pod jobq-N is host N + 1. The console is `kubectl exec -it jobq-0 -- jobq status`.
#
# Make the secret, name the archive, and apply this file. Once the first three pods run, found the
# cluster. Do that only on its first day. The file archive.env has QUORATE_ARCHIVE=s3://BUCKET, and
# the AWS_ variables for that bucket.
#   docker run --rm jobq secret | kubectl create secret generic jobq --from-file=secret=/dev/stdin
#   kubectl create secret generic jobq-archive --from-env-file=archive.env
#   kubectl apply -f kubernetes.yaml
#   kubectl exec jobq-0 -- jobq init
#
# Callers of the service `jobq` need the token. Its port has no encryption, so put TLS before it if
# you do not trust the network of the pods. For a trial, use `kubectl port-forward jobq-0 8000`.
#   kubectl exec jobq-0 -- jobq secret --token /etc/jobq/secret
#
# To grow, raise `replicas`. To shrink, run `jobq remove HOST --wait` for each of the highest ids.
# Then lower `replicas`, and delete their volume claims.
apiVersion: v1
kind: Service
metadata:
  name: jobq-hosts
spec:
  clusterIP: None
  # Hosts find each other before they serve.
  publishNotReadyAddresses: true
  selector: {app: jobq}
  ports:
    - {name: hosts, port: 7000}
---
apiVersion: v1
kind: Service
metadata:
  name: jobq
spec:
  selector: {app: jobq}
  ports:
    - {name: http, port: 8000, targetPort: api}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: jobq
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: jobq}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: jobq
spec:
  serviceName: jobq-hosts
  # At least 3, and at most as many as there are nodes.
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: jobq}
  template:
    metadata:
      labels: {app: jobq}
    spec:
      terminationGracePeriodSeconds: 45
      # The policy keeps a start from opening the console's folder to the group.
      securityContext: {fsGroup: 65532, fsGroupChangePolicy: OnRootMismatch}
      # Two hosts on one node would fail together.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: jobq}
      containers:
        - name: jobq
          # Build it with the Dockerfile, and put the name that it has in your registry here.
          image: jobq
          command: [sh, -c]
          args:
            - exec jobq run --id $(( ${HOSTNAME##*-} + 1 )) --address $HOSTNAME.jobq-hosts:7000
          env:
            # Below the volume's root, so that a rescue can move it aside.
            - {name: QUORATE_DIR, value: /var/lib/jobq/host}
            - {name: QUORATE_SEEDS, value: "1=jobq-0.jobq-hosts:7000,2=jobq-1.jobq-hosts:7000,3=jobq-2.jobq-hosts:7000"}
            - {name: QUORATE_SECRET, value: /etc/jobq/secret}
            - {name: QUORATE_REUSE_ID, value: "true"}
            - {name: QUORATE_LISTEN_ON, value: 0.0.0.0}
            - {name: QUORATE_API, value: "0.0.0.0:8000"}
            - {name: QUORATE_PAGE, value: "0.0.0.0:9000"}
            # Empty unless your Kubernetes copies this label from the node to the pod.
            - name: QUORATE_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
          envFrom:
            # QUORATE_ARCHIVE, such as s3://jobq, and the AWS_ variables for that bucket.
            - secretRef: {name: jobq-archive}
          ports:
            - {name: hosts, containerPort: 7000}
            - {name: api, containerPort: 8000}
            - {name: page, containerPort: 9000}
          startupProbe:
            httpGet: {path: /livez, port: page}
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /livez, port: page}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: page}
            periodSeconds: 2
          volumeMounts:
            - {name: data, mountPath: /var/lib/jobq}
            - {name: secret, mountPath: /etc/jobq, readOnly: true}
      volumes:
        - name: secret
          # The default mode lets all users read it, which the host refuses.
          secret: {secretName: jobq, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
