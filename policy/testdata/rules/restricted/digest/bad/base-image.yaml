container: {builds: [{baseImages: ["a:1", "b@sha256:0"]}]}
want:
  - "web.builds: a base image of web is not pinned: a:1."
