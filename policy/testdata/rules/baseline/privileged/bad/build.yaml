container: {builds: [{privileged: true}, {}]}
want:
  - "web.builds: the build of web runs privileged."
