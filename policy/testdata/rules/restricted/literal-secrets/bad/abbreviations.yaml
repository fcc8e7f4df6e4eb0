container: {env: {DB_PWD: abc, ROOT_PW: abc, HASH_SALT: abc, WIFI_PSK: abc}}
