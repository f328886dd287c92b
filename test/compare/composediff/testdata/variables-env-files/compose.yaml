services:
  app:
    image: plain:1
    env_file:
      - first.env
      - second.env
      - {path: missing.env, required: false}
    environment: [V_ALL=environment, V_FROM_SHELL, V_UNSET]
