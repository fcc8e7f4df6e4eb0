container: {image: "docker.io/library/nginx:latest"}
want:
  - "web.image: the image of web has no version tag: docker.io/library/nginx:latest."
