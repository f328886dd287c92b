services:
  migrate:
    image: plain:1
    command: sh -c 'sleep 3; echo migrate >>/log/order; exit ${STATUS:-0}'
    volumes: ["./log:/log"]
  app:
    image: plain:1
    command: sh -c 'echo app >>/log/order; exec serve'
    volumes: ["./log:/log"]
    depends_on:
      migrate: {condition: service_completed_successfully}
