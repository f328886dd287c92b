printf '%s\n' IN_FILE=file IN_BOTH=file EMPTY= >.env
IN_BOTH=shell up
variables app
