service:
  containers:
    - {name: web, image: nginx, pidFrom: {service: web, container: agent}}
    - {name: agent, image: agent, privileged: true}
want:
  - "agent.privileged: agent runs privileged."
  - "web.pid: web shares the PID namespace of agent, which runs privileged."
