"""The example for Kubernetes through its whole life, under the real controllers. __main__.py has the usage."""
