services:
  app:
    extends: {file: base.yaml, service: base}
    environment: {V_MAIN: main, V_OVERRIDE: main}
