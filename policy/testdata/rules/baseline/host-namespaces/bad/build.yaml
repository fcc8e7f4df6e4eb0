container: {builds: [{network: host}]}
want:
  - "web.builds: the build of web uses the host's network namespace."
