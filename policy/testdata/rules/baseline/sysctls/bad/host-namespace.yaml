service: {networkMode: host, ipc: host, sysctls: {net.core.somaxconn: "1", kernel.shmmax: "1", fs.mqueue.msg_max: "5"}}
want:
  - "web.sysctls.fs.mqueue.msg_max: web sets fs.mqueue.msg_max, which affects the host."
  - "web.sysctls.kernel.shmmax: web sets kernel.shmmax, which affects the host."
  - "web.sysctls.net.core.somaxconn: web sets net.core.somaxconn, which affects the host."
