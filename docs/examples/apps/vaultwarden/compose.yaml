services:
  server:
    image: vaultwarden/server:1.34.3
    environment:
      DOMAIN: https://vault.home.lan
      SIGNUPS_ALLOWED: "true"   # set it to "false" once you have your account
    volumes: ["data:/data"]
    x-gitops:
      route: {host: vault.home.lan, port: 80}

volumes:
  data:
