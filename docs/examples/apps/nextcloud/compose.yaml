services:
  server:
    image: nextcloud:31.0.9-apache
    environment:
      NEXTCLOUD_ADMIN_USER: admin
      NEXTCLOUD_ADMIN_PASSWORD: ${ADMIN_PASSWORD:?}
      NEXTCLOUD_TRUSTED_DOMAINS: cloud.home.lan
      OVERWRITEPROTOCOL: https
      POSTGRES_HOST: db
      POSTGRES_DB: nextcloud
      POSTGRES_USER: nextcloud
      POSTGRES_PASSWORD: ${DB_PASSWORD:?}
    volumes: ["files:/var/www/html"]
    healthcheck:
      test: [CMD, curl, -fsS, "http://localhost/status.php"]
      start_period: 5m   # a new version first upgrades the files and the database
    depends_on:
      db: {condition: service_healthy}
    x-gitops:
      route: {host: cloud.home.lan, port: 80}

  db:
    image: postgres:17
    environment:
      POSTGRES_USER: nextcloud
      POSTGRES_PASSWORD: ${DB_PASSWORD:?}
    volumes: ["db:/var/lib/postgresql/data"]
    healthcheck:
      test: [CMD, pg_isready, --host, 127.0.0.1, --username, nextcloud]
      start_period: 1m

volumes:
  files:
  db:
