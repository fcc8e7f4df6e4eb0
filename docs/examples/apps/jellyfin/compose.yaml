services:
  server:
    image: jellyfin/jellyfin:10.10.7
    environment:
      JELLYFIN_PublishedServerUrl: https://media.home.lan
    volumes:
      - config:/config
      - cache:/cache
      - /srv/media:/media:ro   # a read-only mount is not backed up
    x-gitops:
      route: {host: media.home.lan, port: 8096}
      backup: {exclude: [/cache]}

volumes:
  config:
  cache:
