# A bind written as options of a volume; the device of the second is relative to the root of the host.
volumes:
  - {name: shop_a, key: a, options: {type: none, o: bind, device: /etc}}
  - {name: shop_b, key: b, options: {type: none, o: "rw,rbind", device: ../root}}
  - {name: shop_c, key: c, options: {o: "bind,ro", device: /proc}}
  - {name: shop_d, key: d, options: {type: NONE, o: bind, device: /boot}}
  - {name: shop_e, key: e, options: {type: nfs, o: "addr=10.0.0.2,bind", device: /etc}}
want:
  - "volumes.a: volume a binds host path /etc, which is sensitive."
  - "volumes.b: volume b binds host path /root, which is sensitive."
  - "volumes.c: volume c binds host path /proc, which is sensitive even read-only."
  - "volumes.d: volume d binds host path /boot, which is sensitive."
  - "volumes.e: volume e binds host path /etc, which is sensitive."
