services:
  db:
    image: plain:1
    container_name: shop_database
    hostname: primary
    environment: [REPLY=db]
    networks:
      default:
        aliases: [postgres, db.example.test]
  web: {image: "plain:1", environment: [REPLY=web]}
  client:
    image: plain:1
    links: ["db:linked"]
    extra_hosts: ["myself=127.0.0.1"]
    environment: [REPLY=client]
