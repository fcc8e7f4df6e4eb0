images: {nginx: ""}
container: {image: nginx}
want:
  - "web.user: web runs as root: neither the service nor the image sets a user."
