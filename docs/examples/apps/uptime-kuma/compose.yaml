services:
  server:
    image: louislam/uptime-kuma:2.0.2
    volumes: ["data:/app/data"]
    x-gitops:
      route: {host: uptime.home.lan, port: 3001}

volumes:
  data:
