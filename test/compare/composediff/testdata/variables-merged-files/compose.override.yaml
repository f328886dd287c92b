services:
  app:
    command: serve override
    environment: [V_OVERRIDE=override]
