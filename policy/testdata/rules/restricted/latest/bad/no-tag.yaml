# The colon is the port's.
container: {image: "registry.example:5000/nginx"}
want:
  - "web.image: the image of web has no version tag: registry.example:5000/nginx."
