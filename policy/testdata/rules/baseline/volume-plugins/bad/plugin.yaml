volumes:
  - {name: rclone.shop_a, key: a, driver: rclone, options: {type: local, path: /}}
want:
  - "volumes.a: volume a uses the plugin rclone."
