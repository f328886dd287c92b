services:
  default: {image: "plain:1"}
  changed:
    image: plain:1
    init: true
    cap_drop: [ALL]
    cap_add: [CAP_CHOWN, net_admin]
    security_opt: ["no-new-privileges:true"]
    shm_size: 128m
