container: {image: docker.io/library/scratch:latest}
