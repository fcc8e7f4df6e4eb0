container: {user: "1000", postStart: [{command: [a], user: root}], preStop: [{command: [a]}]}
want:
  - "web.postStart: a post_start hook of web runs as root."
