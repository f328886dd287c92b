services:
  app:
    image: plain:1
    environment:
      V_FILE: ${IN_FILE}
      V_SHELL_WINS: $IN_BOTH
      V_EMPTY_DEFAULTED: ${EMPTY:-default}
      V_EMPTY_KEPT: ${EMPTY-default}
      V_NESTED: ${MISSING:-${IN_FILE}/sub}
      V_MISSING: ${MISSING}
      V_PROJECT: ${COMPOSE_PROJECT_NAME}
