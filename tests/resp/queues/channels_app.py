"""Django Channels: a background worker answers each message to a group. This module is also the project's settings."""

import asyncio

from channels.consumer import AsyncConsumer
from channels.layers import get_channel_layer
from channels.routing import ChannelNameRouter
from common import DOUBLES, NUMBERS, URL, expect, perform, record

INSTALLED_APPS = ["channels"]
ASGI_APPLICATION = "channels_app.application"
CHANNEL_LAYERS = {"default": {"BACKEND": "channels_redis.core.RedisChannelLayer", "CONFIG": {"hosts": [URL]}}}


class Consumer(AsyncConsumer):
    async def work(self, message):
        await self.channel_layer.group_send("listeners", {"type": "result", "value": perform(message["job"])})


application = ChannelNameRouter({"jobs": Consumer.as_asgi()})


async def exercise():
    layer = get_channel_layer()
    listeners = [await layer.new_channel() for _ in range(2)]
    for listener in listeners:
        await layer.group_add("listeners", listener)

    for job in NUMBERS:
        await layer.send("jobs", {"type": "work", "job": job})
        record("acknowledged", job)

    for listener in listeners:
        expect([(await layer.receive(listener))["value"] for _ in NUMBERS], DOUBLES)
        await layer.group_discard("listeners", listener)
    await layer.flush()


if __name__ == "__main__":
    asyncio.run(exercise())
