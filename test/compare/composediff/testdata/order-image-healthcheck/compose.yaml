services:
  db:
    image: checked:1
    command: sh -c 'sleep 4; echo db >>/log/order; exec serve'
    volumes: ["./log:/log"]
  app:
    image: plain:1
    command: sh -c 'echo app >>/log/order; exec serve'
    volumes: ["./log:/log"]
    depends_on:
      db: {condition: service_healthy}
