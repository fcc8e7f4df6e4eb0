container: {resources: {memory: 64MiB, cpu: "0.5", pids: -1}}
want:
  - "web.resources.pids: web disables its process limit."
