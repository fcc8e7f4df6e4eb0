container: {}
want:
  - "web.noNewPrivs: web allows privilege escalation."
