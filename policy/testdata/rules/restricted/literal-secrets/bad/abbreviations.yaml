container: {env: {DB_PWD: abc, ROOT_PW: abc, HASH_SALT: abc, WIFI_PSK: abc}}
want:
  - "web.env.DB_PWD: web sets DB_PWD to a value that looks like a secret."
  - "web.env.HASH_SALT: web sets HASH_SALT to a value that looks like a secret."
  - "web.env.ROOT_PW: web sets ROOT_PW to a value that looks like a secret."
  - "web.env.WIFI_PSK: web sets WIFI_PSK to a value that looks like a secret."
