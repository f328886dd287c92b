services:
  app:
    image: unprivileged:1
    secrets: [password, {source: token, target: renamed}]
    configs: [motto, {source: motto, target: /etc/motto.txt}]
secrets:
  password: {file: ./password.txt}
  token: {environment: TOKEN}
configs:
  motto: {content: "hello from ${COMPOSE_PROJECT_NAME}"}
