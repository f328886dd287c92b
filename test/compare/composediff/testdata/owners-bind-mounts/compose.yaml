services:
  app:
    image: plain:1
    volumes: ["./inbox:/inbox", "./created/below:/seeded", "./app.conf:/etc/app.conf:ro"]
