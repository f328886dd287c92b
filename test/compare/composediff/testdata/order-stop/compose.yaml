x-service: &service
  image: plain:1
  volumes: ["./log:/log"]
services:
  db:
    <<: *service
    command: sh -c 'trap "echo db >>/log/order; exit" TERM; serve & wait'
  app:
    <<: *service
    command: sh -c 'trap "sleep 3; echo app >>/log/order; exit" USR1; serve & wait'
    stop_signal: SIGUSR1
    stop_grace_period: 1m
    depends_on: [db]
  unrelated: *service
