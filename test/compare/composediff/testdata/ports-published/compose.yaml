services:
  app:
    image: plain:1
    command: sh -c 'httpd -p 81 -h /www; exec serve'
    ports:
      - 18001:80
      - 18002-18003:80-81
      - {published: "18004", target: 80}
      - 18005:80/udp
