# A three-node cluster with TLS and passwords. Create the secrets first: see docs/start/install.md.
name: meridian

x-image: &image
  image: meridian:local
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *image
  restart: unless-stopped
  stop_grace_period: 30s
  secrets: [token, root-password]
  command:
    - start
    - --rpc-addr=0.0.0.0:26357
    - --join=node1:26357,node2:26357,node3:26357
    - --token-file=/run/secrets/token
    - --root-password-file=/run/secrets/root-password
  healthcheck:
    test: [CMD, meridian, node, status]
    interval: 10s
    timeout: 10s
    start_period: 2m

services:
  node1:
    <<: *node
    environment:
      MERIDIAN_ADVERTISE_ADDR: node1:26357
    ports: ["127.0.0.1:26257:26257"]
    volumes: ["node1:/var/lib/meridian"]
  node2:
    <<: *node
    environment:
      MERIDIAN_ADVERTISE_ADDR: node2:26357
    ports: ["127.0.0.1:26258:26257"]
    volumes: ["node2:/var/lib/meridian"]
  node3:
    <<: *node
    environment:
      MERIDIAN_ADVERTISE_ADDR: node3:26357
    ports: ["127.0.0.1:26259:26257"]
    volumes: ["node3:/var/lib/meridian"]
  # Creates the cluster and exits. Running it again changes nothing.
  init:
    <<: *image
    depends_on: [node1, node2, node3]
    secrets: [token]
    entrypoint:
      - sh
      - -c
      - |
        until error=$$(meridian init --rpc-addr=node1:26357 --token-file=/run/secrets/token 2>&1); do
          echo "$$error"
          case $$error in *"initialised already"*) exit 0 ;; esac
          sleep 2
        done

secrets:
  token:
    file: secrets/token
  root-password:
    file: secrets/root-password

volumes:
  node1:
  node2:
  node3:
