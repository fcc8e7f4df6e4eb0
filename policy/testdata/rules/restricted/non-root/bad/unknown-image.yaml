container: {image: nginx}
want:
  - "web.user: web may run as root: the service sets no user and the image's user is not known yet."
