# The values of the web service. The role ci may apply this file, because nothing in it runs as root.
keys:
  /config/web:
    greeting: hello
    listen: 0.0.0.0
    web.env: !file web.env.j2
