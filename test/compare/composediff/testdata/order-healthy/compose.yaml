x-service: &service
  image: plain:1
  volumes: ["log:/log"]
services:
  db:
    <<: *service
    command: sh -c 'sleep 4; echo db >>/log/order; exec serve'
    healthcheck: {test: "wget -qO- http://db/", interval: 1s, retries: 100}
  app:
    <<: *service
    command: sh -c 'echo app got $$(wget -qO- http://db/) >>/log/order; exec serve'
    depends_on:
      db: {condition: service_healthy}
volumes: {log: {}}
