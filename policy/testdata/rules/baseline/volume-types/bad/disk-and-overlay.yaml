volumes:
  - {name: shop_a, key: a, options: {type: ext4, device: /dev/sda1}}
  - {name: shop_b, key: b, options: {type: overlay, device: overlay, o: "lowerdir=/etc,upperdir=/srv/u,workdir=/srv/w"}}
  - {name: shop_c, key: c, options: {type: proc, device: proc}}
want:
  - "volumes.a: volume a mounts a host file system of type ext4."
  - "volumes.b: volume b mounts a host file system of type overlay."
  - "volumes.c: volume c mounts a host file system of type proc."
