volumes:
  - {name: shop_a, key: a}
  - {name: shop_b, key: b, driver: local}
