services:
  app:
    image: plain:1
    command: [serve, $$(V_NAME), $$$$(V_NAME), $$V_NAME, $$$$]
    environment:
      V_NAME: value
      V_REFERENCE: $$(V_NAME)
      V_HASH: $$2y$$05$$$$abc
      V_TEXT: "  größe: 'a' \"b\" \\ "
      V_NUMBER: 1.50
      V_WORD: no
    healthcheck:
      test: [CMD, sh, -c, 'echo "$$0" >>/tmp/probes', $$(V_NAME) $$$$]
      interval: 1s
