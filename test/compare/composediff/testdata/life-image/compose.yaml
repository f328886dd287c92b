services:
  migrate:
    image: updated:1
    command: sh -c 'echo version $$VERSION >>/log/migrate'
    volumes: ["./log:/log"]
  app:
    image: updated:1
    restart: always
    depends_on:
      migrate: {condition: service_completed_successfully}
  worker: {image: "updated:1", restart: always}
  idle: {image: "updated:1", restart: always}
