services:
  app:
    image: unprivileged:1
    volumes: ["seeded:/seeded", "private:/private", "absent:/absent"]
volumes: {seeded: {}, private: {}, absent: {}}
