services:
  server:
    image: ghcr.io/paperless-ngx/paperless-ngx:2.18.4
    environment:
      PAPERLESS_URL: https://paper.home.lan
      PAPERLESS_REDIS: redis://queue:6379
      PAPERLESS_SECRET_KEY: ${SECRET_KEY:?}
      PAPERLESS_ADMIN_USER: admin
      PAPERLESS_ADMIN_PASSWORD: ${ADMIN_PASSWORD:?}
    volumes:
      - data:/usr/src/paperless/data   # has the SQLite database
      - media:/usr/src/paperless/media
      - /srv/scans:/usr/src/paperless/consume   # where your scanner puts its files
    depends_on: [queue]
    x-gitops:
      route: {host: paper.home.lan, port: 8000}

  queue:
    image: redis:7
    volumes: ["queue:/data"]

volumes:
  data:
  media:
  queue:
