services:
  base:
    image: plain:1
    command: serve base
    environment: {V_BASE: base, V_MAIN: base}
