registries: [registry.example.com]
container: {builds: [{baseImages: ["a:1", "registry.example.com/b:1"]}]}
want:
  - "web.builds: a base image of web is not from a trusted registry: a:1."
