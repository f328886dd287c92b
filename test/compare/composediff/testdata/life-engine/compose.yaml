x-logged: &logged
  image: plain:1
  command: sh -c 'echo >>/log/$$NAME; exec serve'
  volumes: ["./log:/log"]
services:
  unset: {<<: *logged, environment: [NAME=unset]}
  never: {<<: *logged, environment: [NAME=never], restart: "no", ports: ["80"]}
  on-failure: {<<: *logged, environment: [NAME=on-failure], restart: on-failure}
  unless-stopped: {<<: *logged, environment: [NAME=unless-stopped], restart: unless-stopped}
  always: {<<: *logged, environment: [NAME=always], restart: always}
  stopped-always: {<<: *logged, environment: [NAME=stopped-always], restart: always}
  stopped-unless: {<<: *logged, environment: [NAME=stopped-unless], restart: unless-stopped}
  app: {image: "with-volume:1", restart: always, environment: [REPLY=reachable], volumes: ["data:/named"]}
volumes:
  data:
