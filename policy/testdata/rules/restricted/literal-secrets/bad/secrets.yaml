container:
  env:
    POSTGRES_PASSWORD: example
    JWT_SECRET: s3cr3t
    AWS_SECRET_ACCESS_KEY: abc/def
    DATABASE_URL: postgres://shop:example@db/shop
    BROKER: amqp://guest:guest@mq
    API_KEY: /9j/4AAQ
want:
  - "web.env.API_KEY: web sets API_KEY to a value that looks like a secret."
  - "web.env.AWS_SECRET_ACCESS_KEY: web sets AWS_SECRET_ACCESS_KEY to a value that looks like a secret."
  - "web.env.BROKER: web sets BROKER to a value that looks like a secret."
  - "web.env.DATABASE_URL: web sets DATABASE_URL to a value that looks like a secret."
  - "web.env.JWT_SECRET: web sets JWT_SECRET to a value that looks like a secret."
  - "web.env.POSTGRES_PASSWORD: web sets POSTGRES_PASSWORD to a value that looks like a secret."
