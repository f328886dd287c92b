services:
  app:
    image: plain:1
    read_only: true
    tmpfs: [/tmp, /www]
    volumes:
      - {type: volume, source: empty, target: /seeded, volume: {nocopy: true}}
      - fixed:/private:ro
volumes: {empty: {}, fixed: {}}
