x-failing: &failing
  image: plain:1
  command: sh -c 'echo >>/log/$$NAME; test ! -e /log/broken && exec serve'
  volumes: ["./log:/log"]
services:
  looping: {<<: *failing, environment: [NAME=looping], restart: always}
  limited: {<<: *failing, environment: [NAME=limited], restart: "on-failure:1"}
  sick:
    image: plain:1
    restart: always
    environment: [REPLY=reachable]
    volumes: ["./log:/log"]
    healthcheck:
      test: "! test -e /log/sick || { echo >>/log/sick; false; }"
      interval: 3s
      retries: 1
  client:
    image: plain:1
    depends_on:
      sick: {condition: service_healthy}
