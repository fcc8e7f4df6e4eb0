container: {builds: [{baseImages: ["a:1", "b:latest"]}]}
want:
  - "web.builds: a base image of web has no version tag: b:latest."
